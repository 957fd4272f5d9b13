"""Sends tasks to a Celery worker until there is a file `enough`. The worker must finish each of them."""

import os
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import quote, urlsplit

from celery import Celery

app = Celery("tasks", broker="sqs://app:{}@{}".format(
    quote(os.environ["AWS_SECRET_ACCESS_KEY"], safe=""), urlsplit(os.environ["AWS_ENDPOINT_URL"]).netloc))
# A task whose delivery was lost with its member comes again after the visibility timeout.
app.conf.broker_transport_options = {"visibility_timeout": 3, "wait_time_seconds": 1}
app.conf.task_acks_late = True


@app.task(name="record")
def record(number):
    with open("tasks", "a") as file:
        file.write(f"{number}\n")


def wait_until(most_missing):
    deadline = time.monotonic() + 60
    while len(missing := set(range(sent)) - set(map(int, Path("tasks").read_text().split()))) > most_missing:
        assert worker.poll() is None, "the worker has ended"
        assert time.monotonic() < deadline, f"not finished: {missing}"
        time.sleep(0.02)


if __name__ == "__main__":
    Path("tasks").touch()
    worker = subprocess.Popen([sys.executable, "-m", "celery", "-A", "tasks", "worker", "--concurrency", "2"],
                              env={**os.environ, "PYTHONPATH": str(Path(__file__).parent)})
    sent = 0
    try:
        while not Path("enough").exists():
            record.delay(sent)
            sent += 1
            wait_until(40)
        wait_until(0)
    finally:
        worker.terminate()
        worker.wait()
    print(f"{sent} tasks ran {len(Path('tasks').read_text().split())} times")
