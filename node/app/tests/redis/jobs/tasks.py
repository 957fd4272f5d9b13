"""The tasks for Celery, and their producer. Every tenth task is delayed, and every tenth fails once."""

import itertools, os, pathlib, sys, time

import celery

FOLDER = pathlib.Path(os.environ["JOBS"])
app = celery.Celery("tasks", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
# After a lost connection, the tasks that a worker had fetched are delivered again after this time, by default an hour.
app.conf.broker_transport_options = {"visibility_timeout": 5, "unacked_restore_interval": 1, "unacked_restore_throttle": 1, "unacked_mutex_expire": 5}


def record(name, number):
    with open(FOLDER / name, "a") as file:
        file.write(f"{number}\n")


@app.task(bind=True, name="job", ignore_result=True)
def job(task, number):
    if number % 10 == 0 and not task.request.retries:
        raise task.retry(countdown=0.2)
    record("done", number)


@app.task(name="echo")
def echo(value):
    return value


def produce():
    for number in itertools.takewhile(lambda _: not (FOLDER / "end").exists(), itertools.count()):
        try:
            job.apply_async([number], countdown=1 if number % 10 == 5 else None)
            record("acknowledged", number)
        except celery.exceptions.OperationalError as error:
            print(number, error, flush=True)
        # Paces the jobs, so that the worker often waits.
        time.sleep(0.02)


def fill(count):
    for number in range(int(count)):
        job.delay(10 * number + 1)


def chord():
    assert celery.chord(echo.s(at) for at in range(10))(echo.s()).get(60) == list(range(10))
    assert app.control.ping(timeout=60, limit=1)


if __name__ == "__main__":
    {"produce": produce, "fill": fill, "chord": chord}[sys.argv[1]](*sys.argv[2:])
