"""django-wiki, which anybody may edit."""

import dj_database_url

SECRET_KEY = "only for tests"
ALLOWED_HOSTS = ["*"]
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
DATABASES = {"default": dj_database_url.config(conn_max_age=60)}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
ROOT_URLCONF, SITE_ID, USE_I18N = "urls", 1, False
INSTALLED_APPS = [
    *(f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions", "messages", "sites", "humanize")),
    *("django.contrib.staticfiles", "django_nyt", "mptt", "sekizai", "sorl.thumbnail", "wiki", "extras"),
]
MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "whitenoise.middleware.WhiteNoiseMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "extras.hooks.middleware",
]
PROCESSORS = [
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "django.template.context_processors.request",
    "sekizai.context_processors.sekizai",
]
ENGINE = "django.template.backends.django.DjangoTemplates"
TEMPLATES = [
    {"BACKEND": ENGINE, "DIRS": ["templates"], "APP_DIRS": True, "OPTIONS": {"context_processors": PROCESSORS}}
]
STATIC_URL, STATICFILES_DIRS, WHITENOISE_USE_FINDERS = "/static/", ["static"], True
WIKI_ANONYMOUS_WRITE = WIKI_ANONYMOUS_CREATE = True
WIKI_REVISIONS_PER_HOUR_ANONYMOUS = WIKI_REVISIONS_PER_MINUTES_ANONYMOUS = 10**6
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"all": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["all"]},
}
