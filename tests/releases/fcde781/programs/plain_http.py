"""Uses the daemon of `ringipam.toml` by HTTP on its unix socket, as curl does."""

import json
import os
import socket
from typing import Any


def curl(method: str, path: str, body: Any = None) -> tuple[int, Any]:
    """Send a request. Returns the status and the answer: JSON, or text."""
    data = b"" if body is None else json.dumps(body).encode()
    with socket.socket(socket.AF_UNIX) as daemon:
        daemon.connect(os.environ["RINGIPAM_SOCKET"])
        head = (
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {len(data)}\r\n\r\n"
        )
        daemon.sendall(head.encode() + data)
        answer = b"".join(iter(lambda: daemon.recv(65536), b""))
    head, _, text = answer.decode().partition("\r\n\r\n")
    return int(head.split()[1]), json.loads(text) if "application/json" in head.lower() else text


assert curl("POST", "/v1/prime", {"timeout_s": 10}) == (200, {})
status, lease = curl("POST", "/v1/leases", {"id": "c1", "class": "container", "labels": {"a": "b"}, "timeout_s": 5})
assert (status, lease["address"], lease["prefix_len"], lease["subnet"]) == (201, "10.32.0.2", 16, "10.32.0.0/16")
assert (lease["id"], lease["class"], lease["host"], lease["labels"]) == ("c1", "container", "host1", {"a": "b"})
assert curl("POST", "/v1/leases", {"id": "c1"}) == (200, lease)
status, pair = curl("POST", "/v1/leases/all", {"id": "c2", "subnets": ["10.32.0.0/16", "fd00:32::/64"]})
assert (status, [one["address"] for one in pair["leases"]]) == (201, ["10.32.0.3", "fd00:32::2"])
assert curl("PUT", "/v1/leases/db/10.32.0.9/16?timeout_s=5")[0] == 201
assert curl("PUT", "/v1/leases/db/10.32.0.9/16", {"timeout_s": 5})[0] == 200
status, refused = curl("PUT", "/v1/leases/c2/10.32.0.9/16")
assert (status, refused["error"]["code"], refused["error"]["holder"]["id"]) == (409, "in_use", "db")
assert curl("GET", "/v1/leases?id=c1") == (200, {"leases": [lease]})
assert curl("GET", "/v1/leases?match=d*&class=static&older_than_s=0")[1]["leases"][0]["id"] == "db"
assert curl("GET", "/v1/leases?cluster=true")[1]["unreachable"] == []
assert curl("GET", "/v1/overview?by=host")[1]["rows"][0]["addresses"] == 4
assert curl("POST", "/v1/leases", {"id": "c1", "subnet": "10.99.0.0/24"})[0] == 422

assert curl("GET", "/v1/status")[1]["ranges"][0]["range"] == "10.32.0.0/12"
assert curl("GET", "/v1/ring")[1]["ranges"][0] == "10.32.0.0/12"
assert curl("GET", "/v1/peers")[1]["peers"] == curl("GET", "/v1/conflicts")[1]["conflicts"] == []
assert curl("GET", "/v1/history?address=10.32.0.9")[1]["address"] == "10.32.0.9"
assert curl("GET", "/v1/why?address=10.32.0.9")[1]["owner"] == "host1"
assert curl("GET", "/v1/usage")[1]["usage"][0]["leased"] >= 3
assert curl("GET", "/v1/routes")[1]["mode"] == "off"
plan = curl("GET", "/v1/plan")[1]
changed = curl("PUT", "/v1/plan", {"plan": {"pool": {"a": {"cidr": "10.45.0.0/24"}}}, "based_on": plan["version"]})
assert (changed[0], changed[1]["changes"][0]["name"]) == (200, "pool/a")
assert curl("PUT", "/v1/plan", {"plan": {}})[0] == 200
assert curl("GET", "/v1/groups")[1]["groups"] == curl("GET", "/v1/addresses")[1]["addresses"] == []
assert curl("GET", "/v1/machines")[1]["machines"] == []

assert {one["id"] for one in curl("POST", "/v1/reconcile", {"live": ["c1"], "older_than_s": 0})[1]["leases"]} == {"c2"}
assert curl("DELETE", f"/v1/leases/c1?lease={lease['lease']}") == (200, {"leases": [lease]})
assert curl("DELETE", "/v1/leases/db/10.32.0.9")[0] == 200
assert curl("DELETE", "/v1/leases/db")[1]["error"]["code"] == "not_found"
assert curl("POST", "/v1/leave", {})[0] == 400  # it is alone
assert curl("POST", "/v1/rejoin", {"dry_run": True})[0] == 400  # it has no reason to
assert curl("GET", "/healthz")[0] == curl("GET", "/readyz")[0] == curl("GET", "/metrics")[0] == 200

assert curl("GET", "/v1/import/obstacles")[1]["has_others"] is False
assert curl("POST", "/v1/import", {"claims": [{"id": "camera", "address": "10.32.0.50/16"}]})[0] == 200
(camera,) = curl("GET", "/v1/find?text=camera")[1]["leases"]
assert curl("GET", "/v1/map?cidr=10.32.0.0/24")[1]["cells"][50]["leased"] == 1
assert curl("POST", "/v1/import/keep", {"leases": [{"address": "10.32.0.50", "lease": camera["lease"]}]})[0] == 200
assert curl("POST", "/v1/import/undo", {"leases": [{"id": "camera", "lease": camera["lease"]}]})[0] == 200
assert curl("GET", "/v1/leases?id=camera")[1]["leases"] == []
assert curl("GET", "/v1/hosts")[1]["hosts"][0]["host"] == "host1"
assert curl("GET", "/v1/events?after=0")[1]["events"][0]["text"]
assert curl("GET", "/v1/page")[1]["url"] is None

tables = {"tenant": {"acme": {"pools": ["a"]}}, "keep": {"db": {"pods": ["db/pg-*"], "for": "1h"}}}
assert curl("PUT", "/v1/plan", {"plan": {"pool": {"a": {"cidr": "10.45.0.0/24"}}, **tables}})[0] == 200
status, token = curl("POST", "/v1/tokens", {"name": "ci", "role": "read", "tenant": "acme", "expires_in_s": 60})
assert (status, token["tenant"]) == (200, "acme")
assert [found["id"] for found in curl("GET", "/v1/tokens")[1]["tokens"]] == [token["id"]]
assert curl("DELETE", f"/v1/tokens/{token['id']}") == (200, {"id": token["id"]})
assert curl("GET", "/v1/audit?since_s=3600")[1]["lines"][0]["origin"].startswith("uid:")
assert curl("PUT", "/v1/names/app", {"pattern": "app-[0-9]{2}", "pool": "a"})[1]["state"] == "active"
assert curl("POST", "/v1/names/app/leases", {"id": "n1"})[1]["name"] == "app-01"
assert curl("POST", "/v1/names", {"name": "app-42", "id": "n2"})[1]["lease"]["address"] == "10.45.0.42"
assert curl("GET", "/v1/names?set=app&own=true")[1]["sets"][0]["held"] == 2
assert curl("DELETE", "/v1/leases/n1")[0] == curl("DELETE", "/v1/leases/n2")[0] == 200
assert curl("DELETE", "/v1/names/app")[0] == 200
assert curl("GET", "/v1/kept") == (200, {"kept": []})
assert curl("DELETE", "/v1/kept?service=db/pg-0")[0] == 404
assert curl("GET", "/v1/dns?text=web")[1]["domain"] is None
assert curl("PUT", "/v1/plan", {"plan": {}})[0] == 200

old = {"range": "10.48.0.0/16"}
assert curl("POST", "/v1/ranges/drain", old)[1]["state"] == "draining"
assert curl("GET", "/v1/ranges/left?range=10.48.0.0/16")[1]["leases"] == []
assert curl("POST", "/v1/ranges/retire", old)[1]["state"] == "retired"
assert curl("POST", "/v1/ranges/restore", old)[1]["state"] == "in use"

status, made = curl("PUT", "/v1/networks/both", {"size": 24, "ipv6": True})
assert (status, made["network"]["pools"]) == (200, ["both", "both.v6"])
assert curl("DELETE", "/v1/networks/both")[0] == 200

# Weave's paths
status, address = curl("POST", "/ip/w1")
assert (status, address.endswith("/16")) == (200, True)
assert curl("GET", "/ip/w1") == (200, address)
assert curl("GET", "/ipinfo/defaultsubnet") == (200, "10.32.0.0/16")
assert curl("PUT", "/ip/w2/10.32.0.77/16")[0] == 204
assert curl("DELETE", "/ip/w2/10.32.0.77")[0] == curl("DELETE", "/ip/w1")[0] == 204
assert curl("GET", "/ring")[0] == 200
