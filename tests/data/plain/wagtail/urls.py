from django.http import HttpResponse
from django.urls import include, path

urlpatterns = [
    path("healthz", lambda request: HttpResponse()),
    path("admin/", include("wagtail.admin.urls")),
    path("", include("wagtail.urls")),
]
