"""The nodes and clients that `ringipam` exports, with the methods of all features."""

__lazy_modules__ = [
    "ringipam.api.node",
    "ringipam.client.blocking",
    "ringipam.client.concurrent",
    "ringipam.embedded",
    "ringipam.library",
]

from ringipam import features
from ringipam.api.node import Node
from ringipam.client.blocking import Client
from ringipam.client.concurrent import AsyncClient
from ringipam.embedded import open_host
from ringipam.library import open_node

__all__ = ["AsyncClient", "Client", "Node", "open_host", "open_node"]

features.modules("requests")  # they add their methods to nodes and clients
