"""The input and the options of `hw alert mail` and `hw alert webhook`. `headworks.notifications` sends the message."""
