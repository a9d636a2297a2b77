from django.urls import include, path
from django.views.generic import TemplateView

urlpatterns = [
    path("about/", TemplateView.as_view(template_name="about.html")),
    path("notifications/", include("django_nyt.urls")),
    path("", include("wiki.urls")),
]
