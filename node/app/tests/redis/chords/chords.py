"""Chords of Celery 5.6, which work with several partitions too. From 5.7, they need a script with several keys."""

import sys

import celery
from celery.contrib.testing.worker import start_worker

app = celery.Celery(broker="memory://", backend=f"redis://127.0.0.1:{sys.argv[1]}")


@app.task
def echo(value):
    return value


with start_worker(app, perform_ping_check=False):
    assert celery.chord(echo.s(at) for at in range(10))(echo.s()).get(60) == list(range(10))
