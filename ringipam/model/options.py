"""Says which options of `Config` ask for more than addresses, so that the library can warn if it ignores them."""

from collections.abc import Iterable

from ringipam.model.config import Config

FOR_RUNTIMES = ("docker_plugin", "docker_api", "watch", "cni_dir")
FOR_WHOLE_HOSTS = (
    *("socket", "socket_mode", "socket_group", "http", "audit", "dhcp", "routes", "tunnels", "commands"),
    *("dns", "dns_domain", "dns_listen", "dns_upstream", "kubernetes_peers", "kubernetes_remove_deleted"),
    *FOR_RUNTIMES,
)
"""The other options of HTTP need `http`."""
SWITCHED_OFF = ("none", "off", "('none',)")


def options_in_use(config: Config, names: Iterable[str]) -> list[str]:
    """Return those of these options that neither have their default nor switch something off."""
    default = Config(init="observer", name=config.name, data_dir=config.data_dir)
    changed = (name for name in names if getattr(config, name) != getattr(default, name))
    return [name for name in changed if str(getattr(config, name)) not in SWITCHED_OFF]
