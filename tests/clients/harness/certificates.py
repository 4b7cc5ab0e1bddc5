"""Creates certificates and key stores with openssl and keytool."""

import subprocess

from .processes import DEADLINE, WORK, output_of

STORE_PASSWORD = "store-hunter2"


def file(name):
    return WORK / name


def issue(name, issuer=None, host="IP:127.0.0.1"):
    """Writes NAME.crt, NAME.key, and NAME.pem with both. Without an issuer, the certificate is that of an authority."""
    words = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", f"/CN={name}"]
    if issuer:
        words += ["-CA", file(f"{issuer}.crt"), "-CAkey", file(f"{issuer}.key")]
        words += ["-addext", f"subjectAltName={host}", "-addext", "basicConstraints=critical,CA:FALSE"]
    output_of([*words, "-keyout", file(f"{name}.key"), "-out", file(f"{name}.crt")])
    file(f"{name}.pem").write_text(file(f"{name}.key").read_text() + file(f"{name}.crt").read_text())


def create_certificates():
    for authority in ("ca", "other-ca"):
        issue(authority)
    for name in ("broker", "mirror"):
        issue(name, "ca")
    issue("stranger", "other-ca")
    issue("misnamed", "ca", "DNS:elsewhere.invalid")


def create_stores():
    """Writes the mirror's key and the authority in the formats that have a password."""
    password = ["-passout", f"pass:{STORE_PASSWORD}"]
    output_of(["openssl", "pkcs8", "-topk8", "-in", file("mirror.key"), "-out", file("encrypted.key"), *password])
    output_of(["openssl", "pkcs12", "-export", "-in", file("mirror.pem"), "-out", file("mirror.p12"), *password])
    keytool = ["keytool", "-J-XX:TieredStopAtLevel=1", "-noprompt", "-storepass", STORE_PASSWORD]
    source = ["-srckeystore", file("mirror.p12"), "-srcstorepass", STORE_PASSWORD]
    output_of([*keytool, "-importkeystore", *source, "-destkeystore", file("mirror.jks"), "-deststoretype", "JKS"])
    for name, kind in (("trust.p12", "PKCS12"), ("trust.jks", "JKS")):
        output_of([*keytool, "-importcert", "-file", file("ca.crt"), "-keystore", file(name), "-storetype", kind])


def convert(commands, directory):
    """Runs the commands of a hint, and answers their password prompts."""
    # In a session without a terminal, the prompts read standard input.
    options = {"start_new_session": True, "input": f"{STORE_PASSWORD}\n" * 3, "text": True, "capture_output": True}
    for command in commands.split(" && "):
        assert command.startswith(("openssl ", "keytool ")), command
        done = subprocess.run(command, shell=True, cwd=directory, timeout=DEADLINE, check=False, **options)
        assert done.returncode == 0, f"{command}\n{done.stderr}"
