"""Backups that leave the machine: S3 buckets and age encryption, around an archive whose content is opaque here."""
