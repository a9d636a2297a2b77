from django.core.wsgi import get_wsgi_application

site = get_wsgi_application()


def application(environ, start_response):
    if environ["PATH_INFO"] != "/healthz":
        return site(environ, start_response)
    start_response("200 OK", [("Content-Length", "0")])
    return []
