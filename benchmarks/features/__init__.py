"""The benchmarks of features, in one file for each."""
