"""The development loop: from a source folder to running pods, kept up to date as its files change."""
