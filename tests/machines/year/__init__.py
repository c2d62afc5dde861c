"""A year in the life of a shop on five machines, compressed into an hour.

`plan` draws the events, `events` causes them, and `operator` responds. `rules` judges the `record` that they leave.
"""
