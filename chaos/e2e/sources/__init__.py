"""Stacks that follow a repository on a real Gitea."""
