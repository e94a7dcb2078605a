"""Starts the simulator. It imports the commands only when Ctrl-C is taken care of."""

lazy from sim.cli import run_command
lazy from sim.process import run_as_process


def main(arguments: list[str] | None = None) -> int:
    return run_command(arguments)


def main_of_process() -> int:
    try:
        return run_as_process(main)
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    raise SystemExit(main_of_process())
