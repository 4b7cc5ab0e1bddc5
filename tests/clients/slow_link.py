#!/usr/bin/env python3
"""Backs up, restores and mirrors over links of 0.5 MB/s, with an AWS profile and an S3 server without bulk deletes.

Usage: slow_link.py OTTLA GATEWAY [MIB], with the programs of Ottla and versitygw. The default of 100 MiB takes ten minutes.
"""

import asyncio
import base64
import contextlib
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches"))
from launcher import demo, free_port, running

OTTLA, GATEWAY = sys.argv[1:3]
MIB = int(sys.argv[3]) if len(sys.argv) > 3 else 100
BYTES_PER_SECOND = 500_000


async def slow_link(address):
    """Returns the address of a proxy whose connections share the bandwidth, and which rejects S3's bulk delete."""
    turn = asyncio.Lock()

    async def pump(reader, writer, back):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(16384):
                if data.startswith(b"POST ") and b"?delete" in data.split(b"\r\n")[0]:
                    back.write(b"HTTP/1.1 501 Not Implemented\r\ncontent-length: 0\r\n\r\n")
                    return
                async with turn:
                    await asyncio.sleep(len(data) / BYTES_PER_SECOND)
                writer.write(data)
                await writer.drain()

    async def connect(reader, writer):
        far_reader, far_writer = await asyncio.open_connection(*address.split(":"))
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(pump(reader, far_writer, writer), pump(far_reader, writer, far_writer))

    server = await asyncio.start_server(connect, "127.0.0.1", 0)
    return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


async def ottla(server, line, text=b""):
    process = await asyncio.create_subprocess_exec(OTTLA, "--server", server, *line.split(), stdin=-1, stdout=-1)
    output, _ = await process.communicate(text)
    assert process.returncode == 0, line
    return output


async def assert_same(source, target, what):
    for partition in range(8):
        line = f"consume t --partition {partition} --offset earliest --no-follow --format json"
        assert await ottla(source, line) == await ottla(target, line), f"{what}: partition {partition}"
    print(f"slow link: {what}", flush=True)


async def back_up_and_restore(source, target, bucket):
    await ottla(source, "backup create s3://bucket/prod")
    # A file that no backup needs, and that is old enough to be removed.
    orphan = bucket / "prod/records/orphan.log"
    orphan.write_bytes(b"x")
    os.utime(orphan, (0, time.time() - 48 * 3600))
    await ottla(source, "backup create s3://bucket/prod --keep 1")
    assert len(list((bucket / "prod/snapshots").glob("*.json"))) == 1 and not orphan.exists()
    await ottla(target, "backup restore s3://bucket/prod --skip-verify")
    await assert_same(source, target, "backup, prune and restore")


async def mirror(source, target, what, through):
    await ottla(through[1], f"mirror --from {through[0]} --once")
    await assert_same(source, target, what)


async def main(work):
    s3 = f"127.0.0.1:{free_port()}"
    (work / "s3/bucket").mkdir(parents=True)
    (work / "credentials").write_text("[slow]\naws_access_key_id = key\naws_secret_access_key = secretsecret\n")
    (work / "config").write_text("[profile slow]\nregion = us-east-1\n")
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(AWS_PROFILE="slow", AWS_ALLOW_HTTP="true", AWS_EC2_METADATA_DISABLED="true")
    os.environ.update(AWS_SHARED_CREDENTIALS_FILE=str(work / "credentials"), AWS_CONFIG_FILE=str(work / "config"))
    os.environ["AWS_ENDPOINT_URL"] = f"http://{await slow_link(s3)}"
    with contextlib.ExitStack() as stack:
        keys = ["--access", "key", "--secret", "secretsecret"]
        gateway = [GATEWAY, "--quiet", *keys, "--port", s3, "posix", work / "s3"]
        stack.enter_context(running(*gateway, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        clusters = [stack.enter_context(demo(OTTLA, "--quiet", nodes=1)) for _ in range(4)]
        source, restored, pulled, pushed = (cluster.nodes[0]["http"] for cluster in clusters)
        await ottla(source, "topic create t --partitions 8")
        text = base64.b64encode(os.urandom(MIB * 3 << 18))
        lines = b"".join(text[at : at + 1000] + b"\n" for at in range(0, len(text), 1000))
        await ottla(source, "--quiet produce t --compression none", lines)
        await asyncio.gather(
            back_up_and_restore(source, restored, work / "s3/bucket"),
            mirror(source, pulled, "mirror from a distant source", (await slow_link(source), pulled)),
            mirror(source, pushed, "mirror to a distant target", (source, await slow_link(pushed))),
        )


with tempfile.TemporaryDirectory() as directory:
    asyncio.run(main(Path(directory)))
