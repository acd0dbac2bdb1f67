"""moto as an AWS account, to which OpenTofu applies the files of `isthmus migrate plan-aws`."""

import json
import logging
import os
import subprocess
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import boto3
import pytest
from moto.server import ThreadedMotoServer

import moto_fixes

REGION = "eu-west-1"
KEYS = ("--option", "aws-access-key-id=test", "--option", "aws-secret-access-key=test")
PACKAGES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "isthmus" / "conda"
PLUGINS = PACKAGES / "terraform-provider-aws" / "plugins"


class Account:
    def __init__(self, folder: Path) -> None:
        self.folder, self.moves = folder, str(folder / "moves.json")
        self.patches = pytest.MonkeyPatch()
        moto_fixes.apply(self.patches)
        self.server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        logging.getLogger("werkzeug").setLevel(logging.WARNING)
        self.server.start()
        self.url = f"http://127.0.0.1:{self.server.get_host_and_port()[1]}"
        session = boto3.Session("test", "test", region_name=REGION)
        self.sqs, self.sns, self.iam = (
            session.client(name, endpoint_url=self.url) for name in ("sqs", "sns", "iam")
        )
        self.outputs: dict[str, Any] = {}

    def close(self) -> None:
        urlopen(f"{self.url}/moto-api/reset", data=b"").close()
        self.server.stop()
        self.patches.undo()

    def tofu(self, command: str, *words: str, status: int = 0) -> str:
        program = [PACKAGES / "opentofu" / "bin" / "tofu", command, "-no-color", *words]
        done = subprocess.run(program, cwd=self.folder, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stderr if status else done.stdout

    def apply(self) -> None:
        """An override file selects moto and the installed provider."""
        [provider] = PLUGINS.glob("*/*/aws")
        settings = {
            "access_key": "test",
            "secret_key": "test",
            "skip_metadata_api_check": True,
            "s3_use_path_style": True,
            # The provider prefixes the host of S3 Control with the account id.
            "http_proxy": self.url,
            "endpoints": dict.fromkeys(("sqs", "sns", "iam", "sts", "s3", "s3control"), self.url),
        }
        required = {"aws": {"source": str(provider.relative_to(PLUGINS))}}
        override = {"terraform": {"required_providers": required}, "provider": {"aws": settings}}
        (self.folder / "override.tf.json").write_text(json.dumps(override))
        self.tofu("init", f"-plugin-dir={PLUGINS}")
        self.tofu("apply", "-auto-approve", "-parallelism=50")
        outputs = json.loads(self.tofu("output", "-json"))
        self.outputs = {name: output["value"] for name, output in outputs.items()}
        Path(self.moves).write_text(self.tofu("output", "-json", "moves"))

    def queue_url(self, source: str) -> str:
        return self.outputs["moves"]["queues"][source]["url"]
