"""What can go wrong, by subject. Each file lists its faults in `KINDS`, and sim/runs/faults.py draws from them."""
