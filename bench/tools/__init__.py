"""The developer's commands: dev, compose, plan and test."""
