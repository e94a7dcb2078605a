"""The command `ringipam-sim`."""

from sim.__main__ import main_of_process as main

if __name__ == "__main__":
    raise SystemExit(main())
