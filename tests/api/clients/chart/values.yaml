greeting: one
# How long the hook after an upgrade takes, in seconds.
upgradeSeconds: 0
