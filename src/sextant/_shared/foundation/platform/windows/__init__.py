"""What Windows needs and the standard library lacks. The modules can be imported on any system."""
