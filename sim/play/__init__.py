"""Plays a user's deployment.

`reading` makes a `deployment` of a file. `player` runs it on a `site`, with `containers` and an `operator` for the
events. `reserves` follows the sides of splits, and `forecast` says how they would go on. If starts lacked addresses,
`alternatives` plays again, with the `sizes` that it guesses and the `edits` that give them. The `outcome` is shown by
`answer` in words, and by `chart` as a page.

A `Cluster` uses the site and the operator too. Its site keeps the `logs` of the daemons.
"""
