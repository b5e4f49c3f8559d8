"""The settings and the routes of a site that tells the story during a request."""

import story
from django.http import HttpResponse
from django.urls import path

DEBUG, SECRET_KEY, ROOT_URLCONF = True, "unused", __name__


def tell(request):
    story.tell()
    return HttpResponse()


urlpatterns = [path("", tell)]
