"""Compares the scheduler with kube-scheduler on random clusters and pods."""
