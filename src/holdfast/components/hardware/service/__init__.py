"""The program that examines a server's devices. It records; `readings.py` judges."""
