"""What `setup` and `routes` say if the hosts reach each other, and the packets of containers vanish."""

FOREIGN_ADDRESSES = "Probably a cloud or a switch drops foreign addresses: run `ringipam tunnels on`"
