"""Events of tier B that are no faults, as they last for a whole run with all features."""

TWO_RINGS = "two-rings"
MODE_AVAILABLE = "mode-available"
DEVICES = "devices"
OVERLAPS = "overlapping-commands"

SITUATIONS = {
    TWO_RINGS: "two hosts have formed a ring of their own, and change to the first one",
    MODE_AVAILABLE: "groups have the mode `available`",
    DEVICES: "devices, and in some runs the gateways that CNI names, use addresses without a lease",
    OVERLAPS: "operators change one plan, range or machine on two hosts at once",
}
