"""``dev --debug``: debugpy or the inspector of Node.js in unchanged containers, behind a port of this machine."""
