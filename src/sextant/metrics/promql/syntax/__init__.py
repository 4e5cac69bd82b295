"""The language: lexer, parser, syntax tree and printers."""
