"""What a played deployment has shown. `--json` prints these structs as they are, with times in milliseconds."""

from typing import Literal

from msgspec import Struct

DELAYED_MS = 1_000
"""A start that waits longer for its address is delayed."""

Change = Literal["iprange", "pool", "founders"]


class Side(Struct):
    """The starts of one phase on hosts that reach each other. Each is counted once."""

    name: str
    hosts: list[str]
    served: int = 0
    delayed: int = 0
    refused: int = 0
    longest_wait_ms: int = 0
    """Of a start that got an address."""


class Phase(Struct):
    from_ms: int
    until_ms: int
    what: str
    sides: list[Side]


INTERRUPTED = "interrupted"
"""In `Outcome.untried`: the user did not wait for the trial."""


class Alternative(Struct):
    """What a side has when its split begins, in the best trial of one kind of change."""

    change: Change
    iprange: str
    founders: int
    free_at_start: int
    helps: bool


class Edit(Struct):
    """A value to write into the file of the deployment, or into its address plan."""

    file: Literal["deployment", "plan"]
    key: str
    """As in TOML, such as `pool.web.cidr`."""
    value: int | str | list[str] | dict[str, dict[str, int | str]]


class Trial(Struct):
    """One more play of the whole file, with changes."""

    edits: list[Edit]
    refused_for_lack: int


class Advice(Struct):
    """The edits of a trial in which no start was refused for lack of an address."""

    edits: list[Edit]
    half_size: Literal["too small", "unknown"] | None
    """What the plays say about half of each size. None if no size grows."""
    smallest: list[str] = []
    """The pools for which half the size was played with the other sizes of the advice. "" stands for the range."""


class Reserve(Struct):
    """The free addresses of one side of a split in one pool, for as long as the same hosts are cut off together."""

    side: str
    hosts: list[str]
    pool: str
    """Empty for the addresses outside of pools."""
    from_ms: int
    until_ms: int
    running_at_start: int = 0
    free_at_start: int = 0
    free_at_end: int = 0
    fewest_free: int = 0
    """The lowest of the samples during the split."""
    has_lost_hosts: bool = False
    """A host that ran at the start was down or gone at the end, with its free addresses."""
    has_no_ring: bool = False
    """None of its hosts had reached the ring at the end."""
    lasted_ms: int | None = None
    """From the beginning of the split until the side ran dry. None if it did not."""
    would_last_ms: int | None = None
    """The same if the split went on. None unless `forecast` is "runs dry"."""
    forecast: Literal["runs dry", "never runs dry", "close"] | None = None
    """If the split went on, with the same hosts and the file's load. None if it ran dry, lost hosts or has no ring."""
    would_peak_at: int | None = None
    """The most containers that would run from the end of the split on. None without a forecast or such a limit."""
    addresses_at_end: int | None = None
    """The free and the used addresses that the forecast counts on. None without a forecast."""
    has_later_host_events: bool = False
    """The file lets hosts join, go down or depart after the split. The forecast leaves that out."""
    lacked: int = 0
    """With so many more free addresses at the start, all containers would have got one."""
    alternatives: list[Alternative] = []
    """Only for a side that ran dry, if starts were refused, and only the kinds of change that `trials` has."""
    free: list[int] = []
    """At each sample of the whole run."""
    refused: list[int] = []
    """Until each sample of the whole run."""


class Refusal(Struct):
    """The first start that was refused with an error of this code."""

    code: str
    host: str
    at_ms: int
    message: str
    count: int = 0


class Healing(Struct):
    after: str
    at_ms: int
    took_ms: int | None = None
    """None if the run ended first."""
    waits_for: str = ""
    """The last error of an operator's command that has not succeeded."""


class Sample(Struct):
    """By group, or by host where there are no groups."""

    at_ms: int
    free: dict[str, int]
    refused: dict[str, int]
    """Since the sample before."""


class Outcome(Struct):
    iprange: str
    """The first range for starts that name no pool."""
    ranges: list[str]
    hosts: int
    founders: int
    equal_shares: bool
    """Several hosts have formed the ring, and none has joined before the run."""
    seed: int
    played_ms: int
    partial: bool
    """The user has interrupted the run."""
    violation: str | None
    """It ends the run."""
    served: int
    delayed: int
    refused: int
    most_containers: int
    phases: list[Phase]
    reserves: list[Reserve]
    ran_dry_ms: dict[str, int]
    """Host → its first start that found no free address there, and was delayed or refused. Earliest first."""
    refusals: list[Refusal]
    healings: list[Healing]
    expect: dict[str, int]
    unmet: list[str]
    """The keys of `expect` that do not hold."""
    samples: list[Sample]
    untried: dict[Change, str] = {}
    """A change whose trial did not end → why not."""
    refused_for_lack: dict[str, int] = {}
    """Pool → its starts that were refused for lack of an address, if there were any."""
    trials: list[Trial] = []
    advice: Advice | None = None
    """None if no start lacked an address, or no trial was enough."""
