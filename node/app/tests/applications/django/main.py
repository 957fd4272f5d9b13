"""Starts a project as Django's tutorial does, in an empty folder. Django itself writes the migrations."""

import subprocess
import sys
from pathlib import Path

SETTINGS = """
import dj_database_url, pymysql
pymysql.install_as_MySQLdb()
DATABASES = {"default": dj_database_url.config()}
INSTALLED_APPS += ["polls"]
"""
MODELS = """
from django.db import models

class Question(models.Model):
    text = models.CharField(max_length=20, unique=True)

class Choice(models.Model):
    question = models.ForeignKey(Question, models.CASCADE)
"""
NEW_FIELDS = """
    votes = models.IntegerField(default=1, db_index=True)
    details = models.JSONField(default=dict)
"""
FILL = """
for text in "abc":
    question = Question.objects.create(text=text)
    Choice.objects.bulk_create(Choice(question=question) for _ in range(5))
"""
WORK = """
from django.db.models import F, Sum
from django.test import Client

User.objects.create_superuser("root", password="root")
client = Client(SERVER_NAME="localhost")
client.post("/admin/login/", {"username": "root", "password": "root"})
client.post("/admin/auth/group/add/", {"name": "editors", "permissions": [Permission.objects.first().pk]})

Choice.objects.filter(question__text="a").update(votes=F("votes") + 2)
Question.objects.get(text="b").delete()
votes = Question.objects.annotate(votes=Sum("choice__votes")).order_by("text").values_list("text", "votes")
print("result:", list(votes), Group.objects.get().permissions.count(), LogEntry.objects.get().object_repr)
"""


def python(*arguments):
    subprocess.run([sys.executable, *arguments], check=True)


def migrate(models):
    Path("polls/models.py").write_text(models)
    python("manage.py", "makemigrations")
    python("manage.py", "migrate")


python("-m", "django", "startproject", "mysite", ".")
python("manage.py", "startapp", "polls")
with open("mysite/settings.py", "a") as settings:
    settings.write(SETTINGS)

migrate(MODELS)
python("manage.py", "shell", "--command", FILL)
migrate(MODELS.replace("max_length=20", "max_length=200") + NEW_FIELDS)
python("manage.py", "shell", "--command", WORK)
