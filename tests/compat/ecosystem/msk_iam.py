"""Compares the token that Strandline sends to a listener on loopback with that of AWS's signer. Usage: msk_iam.py STRANDLINE"""

import base64
import os
import socket
import subprocess
import sys
from datetime import UTC, datetime
from io import BufferedReader
from unittest import mock
from urllib.parse import parse_qs

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider

REGION = "ap-south-1"
CLIENT_FILE = b"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=AWS_MSK_IAM\n"


def read_frame(stream: BufferedReader) -> bytes:
    return stream.read(int.from_bytes(stream.read(4), "big"))


def signed_url(token: str) -> str:
    """Without the user agent, which is not signed."""
    return base64.urlsafe_b64decode(token + "==").decode().split("&User-Agent=")[0]


def token_of_strandline(binary: str) -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        command = [binary, "kafka-topics", "--list", "--bootstrap-server", address, "--command-config", "/dev/stdin"]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as tool:
            try:
                assert tool.stdin
                tool.stdin.write(CLIENT_FILE)
                tool.stdin.close()
                connection, _ = listener.accept()
                connection.settimeout(30)
                stream = connection.makefile("rb")
                correlation_id = read_frame(stream)[4:8]
                connection.sendall((10).to_bytes(4, "big") + correlation_id + bytes(6))
                return read_frame(stream).split(b"auth=Bearer ")[1].rstrip(b"\x01").decode()
            finally:
                tool.kill()


os.environ.update(
    AWS_EC2_METADATA_DISABLED="true",
    AWS_REGION=REGION,
    AWS_ACCESS_KEY_ID="ASIAEXAMPLE",
    AWS_SECRET_ACCESS_KEY="example/secret+key",
    AWS_SESSION_TOKEN="example/session+token==",
)
ours = signed_url(token_of_strandline(sys.argv[1]))
signed_at = datetime.strptime(parse_qs(ours)["X-Amz-Date"][0], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
assert abs((datetime.now(UTC) - signed_at).total_seconds()) < 120, signed_at
with mock.patch("botocore.auth.get_current_datetime", return_value=signed_at):
    theirs = signed_url(MSKAuthTokenProvider.generate_auth_token(REGION)[0])
assert ours == theirs, f"\n{ours}\n{theirs}"
