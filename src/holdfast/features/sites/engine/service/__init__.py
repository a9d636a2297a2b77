"""The program that tells every host which of two sites is in charge."""
