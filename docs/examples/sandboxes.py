"""A FastAPI service that gives each sandbox an address.

$ uvicorn sandboxes:app
$ curl -X PUT localhost:8000/sandboxes/a
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import FastAPI, Query, Request
from fastapi.responses import JSONResponse

from ringipam import AsyncClient, Lease, RingIpamError
from ringipam.results import GuestDict

STATUS = {"bad_request": 400, "not_found": 404, "no_space": 507}
"""By the code of an error. The others are not the caller's fault."""


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, AsyncClient]]:
    async with AsyncClient() as client:  # all requests share it
        yield {"ipam": client}


app = FastAPI(lifespan=lifespan)


@app.put("/sandboxes/{name}")
async def create(name: str, request: Request) -> Lease:
    """Return the lease of a sandbox. A repeated request gets the same one."""
    # With the prefix, callers cannot name the leases of other programs.
    return await request.state.ipam.allocate(f"sandbox-{name}")


@app.get("/sandboxes/{name}/network")
async def network(name: str, request: Request) -> GuestDict:
    """Return the address, gateway, name servers and MTU of a sandbox."""
    return await request.state.ipam.guest(f"sandbox-{name}")


@app.delete("/sandboxes/{name}", status_code=204)
async def delete(name: str, lease: Annotated[str, Query(min_length=1)], request: Request) -> None:
    """Release the address of a sandbox that has ended. With `?lease=`, a late request cannot free a newer lease."""
    await request.state.ipam.release(f"sandbox-{name}", lease=lease)


@app.exception_handler(RingIpamError)
async def refused(request: Request, error: RingIpamError) -> JSONResponse:
    return JSONResponse({"detail": error.message}, STATUS.get(error.code, 503))
