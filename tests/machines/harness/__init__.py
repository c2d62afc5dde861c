"""Test machines, and what cases need to use them."""
