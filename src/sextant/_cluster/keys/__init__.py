"""A cluster's keys: noticing their loss, replacing them, and bringing the new ones to its other machines."""
