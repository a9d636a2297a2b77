"""The program that manages the mail queues on servers."""
