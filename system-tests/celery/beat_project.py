"""A Django project that only keeps the schedule of django-celery-beat, for `applications.py`."""

from celery import Celery

app = Celery()

SECRET_KEY = "for tests"
INSTALLED_APPS = ["django_celery_beat"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "beat.sqlite3"}}
TIME_ZONE = "UTC"
