"""The command `ringipam-sim`. It imports the simulator only when Ctrl-C is taken care of."""


def main() -> int:
    try:
        from sim.process import run_as_process

        return run_as_process(_command)
    except KeyboardInterrupt:
        return 130


def _command() -> int:
    from sim.__main__ import main as run_command

    return run_command()


if __name__ == "__main__":
    raise SystemExit(main())
