"""Serves the text files of a folder as the Kubernetes resource ``notes``."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from sextant.extension import ApiGroup, Call, Object, main

FOLDER = Path(os.environ.get("NOTES", "notes"))
api = ApiGroup("notes.example.com", "v1")


class Note(Object):
    """A text file outside the cluster."""

    text: Annotated[str, Meta(description="What the file says.", max_length=1000)]


@api.resource(Note, namespaced=False, columns={"Text": ".text"})
def notes() -> Iterator[Note]:
    for file in FOLDER.glob("*.txt"):
        yield Note(metadata={"name": file.stem}, text=file.read_text().removesuffix("\n"))


@notes.save
def save(note: Note) -> None:
    (FOLDER / f"{note.name}.txt").write_text(note.text + "\n")


@notes.delete
def delete(note: Note) -> None:
    (FOLDER / f"{note.name}.txt").unlink()


@notes.subresource("hello")
def hello(note: Note, call: Call) -> str:
    return f"Hello {call.user}, {note.name} says: {note.text}\n"


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    main(api)
