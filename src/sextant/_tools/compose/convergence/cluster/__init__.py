"""What a project of containers has in the API server, and shares with its other form: record, claims and images."""
