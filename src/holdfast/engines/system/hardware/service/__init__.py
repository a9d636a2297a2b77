"""The program that examines a server's devices. It only records their values, which `readings.py` judges."""
