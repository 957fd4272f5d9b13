# Wagtail's settings for the forwarded ports. In a pod, use cms-db:5432, cms-cache:6379 and cms-files:9000.
# The credentials come from PGPASSWORD, REDIS_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
import os

from .base import INSTALLED_APPS, STORAGES

# On PostgreSQL, the search of Wagtail needs this app.
INSTALLED_APPS += ["django.contrib.postgres"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": 25432,
        "NAME": "app",
        "USER": "app",
    }
}
CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": "redis://127.0.0.1:26379",
        "OPTIONS": {"password": os.environ["REDIS_PASSWORD"]},
    }
}
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
STORAGES["default"] = {
    "BACKEND": "storages.backends.s3.S3Storage",
    "OPTIONS": {
        "endpoint_url": "http://127.0.0.1:29000",
        "bucket_name": "media",
        "file_overwrite": False,
    },
}
