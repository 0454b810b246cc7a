"""Writes valid inputs of a fuzz target into a directory: random bytes never become a certificate or a ClientHello."""

import base64
import contextlib
import json
import pathlib
import ssl
import subprocess
import sys


def handshake():
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        context, sent = ssl.create_default_context(), ssl.MemoryBIO()
        context.maximum_version = version
        context.set_ecdh_curve("X25519")
        with contextlib.suppress(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
        yield sent.read()


def stores():
    for key in (["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], ["ed25519"]):
        command = ["openssl", "req", "-x509", "-newkey", *key, "-nodes", "-keyout", "-", "-subj", "/O=a/CN=b", "-addext", "subjectAltName=DNS:b"]
        yield subprocess.run(command, check=True, capture_output=True).stdout.replace(b"-----BEGIN CERT", b"\0-----BEGIN CERT")
    yield b'a.Module required username="a" /* b */ password="c\\"";'


def token():
    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    for algorithm in ("ES256", "HS256", "RS256", "none"):
        parts = [json.dumps(part).encode() for part in ({"alg": algorithm, "kid": "a"}, {"sub": "a", "exp": 2**40})]
        yield b".".join(map(encoded, [*parts, bytes(range(64))]))
    number = encoded(bytes(range(32))).decode()
    for key in ({"kty": "EC", "crv": "P-256", "x": number, "y": number}, {"kty": "RSA", "e": "AQAB", "n": number}, {"kty": "oct", "k": number}):
        yield json.dumps({"keys": [key | {"kid": "a", "use": "sig"}]}).encode()


def sasl():
    yield b"\0\0alice\0secret"
    last = b"\xffc=biws,r=anonce,p=" + base64.b64encode(bytes(32))
    yield b"\1n,,n=alice,r=a" + last
    yield b"\2n,,n=token,r=a,tokenauth=true" + last
    yield b"\3n,a=alice,\1auth=Bearer a.b.c\1key=value\1\1\xff\1"


def rules():
    yield b"RULE:^CN=(.*),O=(\\w+)$/$1@$2/L,DEFAULT\0CN=a,O=b"


def parquet():
    file = (pathlib.Path(__file__).parent.parent / "tests/fixtures/segment.parquet").read_bytes()
    yield file[: int.from_bytes(file[8:12])]
    # A batch of one record with a key, a value and a header.
    batch = bytes(7) + b"\1" + bytes(49) + b"\0\0\0\1" + b"\x18\0\0\0\2k\2v\2\2h\2x"
    yield batch
    # A block whose frame is not compressed, with that batch as it is.
    batch = batch[:8] + (len(batch) - 12).to_bytes(4) + bytes(4) + b"\2" + batch[17:]
    frame = bytes(27) + b"\1\2\1\0" + bytes(10) + bytes([len(batch)]) + batch
    yield b"P" + bytes(39) + len(frame).to_bytes(4) + bytes(4) + len(batch).to_bytes(4) + bytes(8) + frame


SEEDS = {seeds.__name__: seeds for seeds in (handshake, stores, token, sasl, rules, parquet)}
for index, seed in enumerate(SEEDS.get(sys.argv[1], list)()):
    pathlib.Path(sys.argv[2], f"seed-{index}").write_bytes(seed)
