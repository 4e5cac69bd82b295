"""Views for people: why a request goes where it goes, what a change would do, and the state of each proxy."""
