"""The programs that pause and examine a pooler on its host."""
