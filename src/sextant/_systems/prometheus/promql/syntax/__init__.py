"""PromQL syntax: lexer, parser, syntax tree and printers."""
