"""What a project may do only with the user's approval, and the sandbox for its build code."""
