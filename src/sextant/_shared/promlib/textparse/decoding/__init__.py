"""The parsers' loops over bytes. The modules are meant to be compiled by mypyc, and also run as they are."""
