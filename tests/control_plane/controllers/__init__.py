"""The differential suite of controllers: generated steps, and the settled state after each."""
