"""The helpers that inject faults and watch a server during a drill."""
