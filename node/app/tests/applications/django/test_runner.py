"""Runs `manage.py test` as the manual says, twice, in an empty folder. The real database must keep its row."""

import subprocess
import sys
from pathlib import Path

SETTINGS = """
import dj_database_url, pymysql
pymysql.install_as_MySQLdb()
DATABASES = {"default": dj_database_url.config()}
INSTALLED_APPS = ["polls"]
ROOT_URLCONF = None
"""
MODELS = """
from django.db import models

class Choice(models.Model):
    votes = models.IntegerField(default=1)
"""
TESTS = """
from django.db import connection
from django.test import TestCase, TransactionTestCase
from .models import Choice

class Counting:
    def test_begins_empty(self):
        Choice.objects.bulk_create(Choice() for _ in range(10))
        self.assertEqual(Choice.objects.count(), 10)
        self.assertTrue(connection.settings_dict["NAME"].startswith("test_"))

class RolledBack(Counting, TestCase):
    pass

class Flushed(Counting, TransactionTestCase):
    pass
"""


def python(*arguments):
    subprocess.run([sys.executable, *arguments], check=True)


python("-m", "django", "startproject", "mysite", ".")
python("manage.py", "startapp", "polls")
with open("mysite/settings.py", "a") as settings:
    settings.write(SETTINGS)
Path("polls/models.py").write_text(MODELS)
Path("polls/tests.py").write_text(TESTS)

python("manage.py", "makemigrations")
python("manage.py", "migrate")
python("manage.py", "shell", "--command", "Choice.objects.create()")
python("manage.py", "test", "--keepdb")

Path("polls/models.py").write_text(MODELS + "    text = models.CharField(max_length=20, default='')\n")
python("manage.py", "makemigrations")
python("manage.py", "test", "--keepdb")
python("manage.py", "shell", "--command", "print('result:', Choice.objects.count())")
