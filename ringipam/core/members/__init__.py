"""Who is there: links, the election, gossip, rounds, leaving and rejoining."""
