"""The simulator for users: `play` runs the deployment of a file, and `testing` gives a cluster to their own tests.

`site` has the machines that both use, and `operator` carries out the events of both. For `play`, `reading` makes a
`deployment` of a file, and `player` runs it with `containers`. `reserves` follows the sides of splits, and
`alternatives` says what to try for those that ran dry. The `outcome` is shown by `answer` in words, and by `chart` as a
page. For `testing`, `logs` keeps the events of the daemons.
"""
