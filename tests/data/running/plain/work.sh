#!/bin/sh
# work.sh NAME SECONDS: a worker that needs that long to finish after SIGTERM.
trap 'sleep "$2"; touch "$STATE_DIRECTORY/$1"; exit' TERM
while :; do sleep 1; done
