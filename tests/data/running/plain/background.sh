#!/bin/sh
# background.sh NAME SECONDS: starts a task of that length, and exits without waiting for it.
(echo began; sleep "$2"; echo ended) >> "$STATE_DIRECTORY/$1" 2>&1 &
