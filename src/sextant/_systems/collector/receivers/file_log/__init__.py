"""The ``file_log`` receiver, which tails log files across rotation, truncation and compression."""
