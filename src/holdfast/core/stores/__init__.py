"""Where applications keep their data, and the refusal of edits after which they would not find it."""
