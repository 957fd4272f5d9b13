"""Runs a worker and a producer of numbered jobs, and checks that the acknowledged jobs have run.

    run.py celery|sidekiq REDIS_URL FOLDER [BACKLOG]

The jobs write their numbers to FOLDER/done. The run ends when FOLDER/end has the number of jobs that may be lost.
With BACKLOG, it instead adds so many plain jobs, and prints how many of them the worker then runs in a second.
"""

import os, pathlib, subprocess, sys, time

library, url, folder = sys.argv[1], sys.argv[2], pathlib.Path(sys.argv[3])
HERE = pathlib.Path(__file__).parent
CELERY = [sys.executable, "tasks.py"]
SIDEKIQ = ["ruby", "jobs.rb"]
CONCURRENCY = f"--concurrency={os.environ.get('CONCURRENCY', 2)}"
WORKER, PRODUCER = {
    "celery": ([sys.executable, "-m", "celery", "--app=tasks", "worker", CONCURRENCY], CELERY),
    "sidekiq": (["sidekiq", "--require=./jobs.rb", CONCURRENCY], SIDEKIQ),
}[library]
DELAY_SECONDS, END_SECONDS = 15, 80
ENVIRONMENT = {**os.environ, "REDIS_URL": url, "JOBS": str(folder), "PYTHONDONTWRITEBYTECODE": "1"}


def start(name, command):
    with open(folder / f"{name}.log", "w") as log:
        return subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], cwd=HERE, env=ENVIRONMENT, stdout=log, stderr=log)


def read(name):
    return (folder / name).read_text() if (folder / name).exists() else ""


def check(holds, what):
    problems = [line for line in (read("worker.log") + read("producer.log")).splitlines() if " INFO: " not in line]
    assert holds, "\n".join([*problems[-150:], what])


def wait(is_done, deadline=float("inf")):
    while not is_done() and time.monotonic() < deadline:
        check(worker.poll() is None, "the worker has ended")
        check(not producer.poll(), "the producer has failed")
        time.sleep(0.1)


def missing():
    return sorted(set(read("acknowledged").split()) - set(read("done").split()))


if backlog := sys.argv[4:]:
    producer = start("producer", [*PRODUCER, "fill", *backlog])
    producer.wait()
    worker = start("worker", WORKER)
    wait(lambda: read("done"))
    began, done_before = time.time(), len(read("done").split())
    wait(lambda: len(read("done").split()) >= int(backlog[0]))
    print((int(backlog[0]) - done_before) / (os.path.getmtime(folder / "done") - began))
    sys.exit()

worker, producer = start("worker", WORKER), start("producer", [*PRODUCER, "produce"])
wait(lambda: read("end") and producer.poll() == 0)
may_be_lost = int(read("end"))
# Delayed jobs and retries get their time before they count as lost.
wait(lambda: not missing(), time.monotonic() + DELAY_SECONDS)
wait(lambda: len(missing()) <= may_be_lost, time.monotonic() + END_SECONDS)
check(len(missing()) <= may_be_lost, f"these jobs have not run: {missing()}")
print(len(read("acknowledged").split()), "jobs were acknowledged; not run by the end:", missing())

if library == "celery":
    subprocess.run([*CELERY, "chord"], cwd=HERE, env=ENVIRONMENT, check=True)
