"""The simulator for users: `play` runs the deployment of a file, and `testing` gives a cluster to their own tests.

`site` has the machines that both use, and `operator` carries out the events of both. For `play`, `reading` makes a
`deployment` of a file, and `player` runs it with `containers`. `reserves` follows the sides of splits, and
`forecast` says how they would go on. If starts lacked addresses, `alternatives` plays again, with the `sizes` that it
guesses and the `edits` that give them. The `outcome` is shown by `answer` in words, and by `chart` as a page. For
`testing`, `logs` keeps the events of the daemons.
"""
