"""The topology of a design, as text and as a picture."""
