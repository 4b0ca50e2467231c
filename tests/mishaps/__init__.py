"""Runs real nodes through a seeded draw of everyday mishaps, heals them, and checks the session.

A module uses only those below it:

    __main__    the command line, which runs each seed in namespaces of its own
    run         the course of one seed
    of_owners   the mishaps in which the owner changes the session
    of_machines the mishaps of processes, disks and links
    drills      a lost quorum, and a start from an old copy of a folder
    exact       the end of an exact fit
    checks      what must hold afterwards
    usage       memory, descriptors and disk space over time
    session     the nodes of one session, and the commands of its owner
    script      a machine on which a PyTorch script trains (`training` is that script)
    node        a machine that runs the program
    network     routers, links and servers (`gateway` is a faulty router)
    plan        what a seed draws
    kinds       the kinds of session, and their data
    waiting     complaints, the story, and waiting for a condition
"""
