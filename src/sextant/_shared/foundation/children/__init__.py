"""Child programs: those that end with this process whatever happens, and those that blocking code waits for."""
