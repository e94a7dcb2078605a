"""Who may issue what: possession, ranges, pools, and the search for space."""
