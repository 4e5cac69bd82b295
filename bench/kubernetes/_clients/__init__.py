"""The programs that the group ``client`` measures, one for each library."""
