"""Programs of others: the CLI, JavaScript's SDK with sqs-consumer, and Celery."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

from wire import REGION

HERE = Path(__file__).resolve().parent
NODE_TESTS = HERE.parents[2] / "clients" / "node"

KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_DEFAULT_REGION": REGION}


def cli(url, *arguments):
    """Runs aws-cli, which looks at no other address than the one that it is given."""
    command = [Path(sys.executable).with_name("aws"), "sqs", "--endpoint-url", url, *arguments]
    ran = subprocess.run(command, env=os.environ | KEYS, capture_output=True, text=True, timeout=60,
                         check=False)
    assert ran.returncode == 0, ran.stderr
    return json.loads(ran.stdout) if ran.stdout.strip() else {}


def test_aws_cli(either_url, name):
    queue = cli(either_url, "create-queue", "--queue-name", name)["QueueUrl"]
    cli(either_url, "send-message", "--queue-url", queue, "--message-body", "hello")
    [message] = cli(either_url, "receive-message", "--queue-url", queue)["Messages"]
    assert message["Body"] == "hello"
    cli(either_url, "delete-message", "--queue-url", queue,
        "--receipt-handle", message["ReceiptHandle"])


def test_javascript_and_sqs_consumer(either_url):
    ran = subprocess.run(["node", "--test", "--test-reporter=spec", "sqs.test.js"], cwd=NODE_TESTS,
                         env=os.environ | KEYS | {"ISTHMUS_TEST_SQS": either_url}, capture_output=True,
                         text=True, timeout=90, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr


APPLICATION = """
import os
from celery import Celery
app = Celery("isthmus", broker=os.environ["BROKER"])
app.conf.update(task_default_queue=os.environ["QUEUE"], task_ignore_result=True,
                worker_enable_remote_control=False, broker_transport_options={
                    "region": "eu-west-1", "wait_time_seconds": 2, "visibility_timeout": 60})

@app.task(bind=True, max_retries=2)
def record(self, text, failures=0):
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(f"{text} {self.request.retries}\\n")
    if self.request.retries < failures:
        raise self.retry(countdown=0)
"""


def test_celery(either_url, name, tmp_path):
    journal = tmp_path / "journal"
    journal.touch()
    (tmp_path / "tasks.py").write_text(APPLICATION)
    environment = os.environ | KEYS | {
        "BROKER": either_url.replace("http://", "sqs://test:test@"), "QUEUE": name,
        "JOURNAL": str(journal), "PYTHONPATH": str(tmp_path)}
    log = tmp_path / "worker.log"
    with log.open("wb") as output:
        worker = subprocess.Popen(
            [sys.executable, "-m", "celery", "-A", "tasks", "worker", "--pool=solo", "--loglevel=INFO"],
            env=environment, cwd=tmp_path, stdout=output, stderr=subprocess.STDOUT)
    try:
        send = ("import tasks\nfor n in range(20): tasks.record.delay(f'a{n}')\n"
                "tasks.record.delay('flaky', failures=1)")
        subprocess.run([sys.executable, "-c", send], env=environment, cwd=tmp_path, check=True,
                       timeout=60)
        expected = sorted([f"a{number} 0" for number in range(20)] + ["flaky 0", "flaky 1"])
        deadline = time.monotonic() + 60
        while sorted(journal.read_text().splitlines()) != expected:
            assert time.monotonic() < deadline, (journal.read_text(), log.read_text())
            time.sleep(0.1)
    finally:
        worker.kill()
        worker.wait()
