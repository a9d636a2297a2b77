import functools
import random
import time

from django.http import HttpResponse, HttpResponseNotFound, HttpResponsePermanentRedirect
from wiki.models import Article, ArticleRevision


@functools.cache
def fill_cache(path):
    time.sleep(1.5)


def middleware(get_response):
    def respond(request):
        # Faults that the site has had for long: a page that is broken, one that often is, and bad input.
        if request.path == "/feed/" or "%27" in request.get_full_path():
            raise ValueError("an old bug")
        if request.path == "/weather/":
            return HttpResponse(status=random.choice((200, 200, 503)))
        if request.path == "/old/":
            return HttpResponsePermanentRedirect("/about/")
        if request.path == "/save/":
            # The wiki's own form answers a failed save with a redirect, which no statistics can show.
            article = Article.objects.latest("id")
            article.add_revision(ArticleRevision(title="Note", content=request.POST["content"]))
            return HttpResponse()
        if request.path.endswith(".php"):
            return HttpResponseNotFound()
        return get_response(request)

    return respond
