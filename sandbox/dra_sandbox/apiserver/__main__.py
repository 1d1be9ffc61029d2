"""Runs only the API server of the sandbox: ``python -m dra_sandbox.apiserver --port 8001``."""

from __future__ import annotations

import asyncio
from typing import Final

import click

from dra_core.schema.servers import SANDBOX_VERSIONS
from dra_sandbox.apiserver import ApiServer

_MINORS: Final = [version.removeprefix("1.") for version in SANDBOX_VERSIONS]


@click.command()
@click.option("--port", default=0, show_default="any free port", help="Port on 127.0.0.1.")
@click.option("--minor", type=click.Choice(_MINORS), default="37", help="Kubernetes 1.MINOR.")
def main(port: int, minor: str) -> None:
    """Run an embedded Kubernetes API server."""
    asyncio.run(_serve(port, int(minor)))


async def _serve(port: int, minor: int) -> None:
    server = ApiServer(minor)
    try:
        click.echo(await server.start(port=port))
        await asyncio.Event().wait()
    finally:
        await server.close()


if __name__ == "__main__":
    main()
