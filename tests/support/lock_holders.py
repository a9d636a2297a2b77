"""Ordinary programs that use file locks in a shared folder. They print `ok` for each acknowledged write."""

# Arguments: the kind of section (see `KINDS`), the file, the number of sections, and the seconds of work in each.
# With `stdin` for the seconds, the work lasts until standard input ends.
COUNT = """
import fcntl, os, sys, time
kind, path, sections, work = sys.argv[1:]
for _ in range(int(sections)):
    try:
        with open(os.open(path + ".lock" * (kind == "beside"), os.O_RDWR | os.O_CREAT), "r+b", 0) as locked:
            (fcntl.lockf if kind == "fcntl" else fcntl.flock)(locked, fcntl.LOCK_EX)
            if kind == "beside":
                with open(path) as file:
                    value = int(file.read())
            else:
                value = int(locked.read())
            print("locked", flush=True)
            sys.stdin.read() if work == "stdin" else time.sleep(float(work))
            if kind == "beside":
                with open(path + ".new", "w") as file:
                    file.write(str(value + 1))
                os.rename(file.name, path)
            else:
                os.pwrite(locked.fileno(), b"%10d" % (value + 1), 0)
            print("ok", flush=True)
    except OSError as error:
        print(error, flush=True)
        time.sleep(0.5)
"""
# `beside` takes its lock on a separate, empty file, and replaces the counter by a rename.
KINDS = ("flock", "fcntl", "beside")
# Keeps its lock, and appends its name until standard input ends. Arguments: the file, the name.
APPEND = """
import fcntl, select, sys
with open(sys.argv[1], "ab", 0) as file:
    fcntl.flock(file, fcntl.LOCK_EX)
    print("locked", flush=True)
    while not select.select([sys.stdin], [], [], 0.3)[0]:
        try:
            file.write(sys.argv[2].encode())
            print("ok", flush=True)
        except OSError as error:
            print(error, flush=True)
"""
