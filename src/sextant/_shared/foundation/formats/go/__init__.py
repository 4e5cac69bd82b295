"""Go standard library formats that the upstream projects expose, such as durations and letter case."""
