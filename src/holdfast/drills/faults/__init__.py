"""Engine-independent faults, their targets and injection, and the scenarios built from them."""
