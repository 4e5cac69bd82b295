"""What an evaluation reads, passes on and returns."""
