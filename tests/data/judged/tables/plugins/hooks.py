import asyncio
import random

from datasette import Response, hookimpl

WARM_PATHS = set()


async def answer(path, query):
    # Faults that the site has had for long: a page that is broken, one that often is, and bad input.
    if path == "/feed/" or b"%27" in query:
        return Response.text("an old bug", status=500)
    if path == "/weather/":
        return Response.text("", status=random.choice((200, 200, 503)))
    if path == "/old/":
        return Response.redirect("/about", status=301)
    await asyncio.sleep(0)
    return None


@hookimpl
def asgi_wrapper():
    def wrap(site):
        async def application(scope, receive, send):
            if scope["type"] == "http" and (response := await answer(scope["path"], scope["query_string"])):
                return await response.asgi_send(send)
            return await site(scope, receive, send)

        return application

    return wrap
