"""A worker that prints without flushing."""

import os
import time

print(6 * 7)
os.system("locale charmap")
time.sleep(9999)
